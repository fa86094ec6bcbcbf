"""The number of processes that ``-n auto`` starts."""

import pytest


@pytest.mark.parametrize(("cores", "workers"), [(2, 4), (6, 8), (7, 8), (64, 8)])
def test_at_most_8_workers_start(
    cores: int, workers: int, pytestconfig: pytest.Config, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTEST_XDIST_AUTO_NUM_WORKERS", str(cores))  # replaces xdist's count of the cores
    assert pytestconfig.hook.pytest_xdist_auto_num_workers(config=pytestconfig) == workers
