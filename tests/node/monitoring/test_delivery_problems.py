"""What the status says about a receiver that has lost an alert."""

from unittest.mock import Mock

from node.monitoring.delivery_problems import find_receiver_problems
from node.state.notification import DROPPED


def test_note_on_a_lost_alert_says_when_it_ends() -> None:
    receiver = Mock(progress=Mock(failures=0, detail=DROPPED), is_late=False)
    (problem,) = find_receiver_problems(Mock(receivers=lambda: [receiver]))
    assert "stays until the next alert" in problem.text
