"""Receivers of notifications."""

import pytest

from node.daemon.settings import notifier_settings
from node.notify.settings import Chat, Mail, Script, Subscription, Webhook
from tests.node.config.helpers import MINIMAL, accepted, errors_of, warnings_of


def notify(*lines: str) -> str:
    return MINIMAL + '[[notify]]\nname = "ops"\n' + "".join(f"{line}\n" for line in lines)


def test_webhook(tmp_path) -> None:
    for name, text in (("url", "https://hooks.example.net/T0K3N?x=1"), ("key", "hunter2")):
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o600)
    text = notify('type = "webhook"', 'url = "file:url"', 'secret = "file:key"', 'events = "endpoint.*"')
    config = accepted(text, base=tmp_path)
    settings = notifier_settings(config, {})
    receiver = settings.receivers["ops"]
    assert receiver.channel == Webhook("https://hooks.example.net/T0K3N?x=1", b"hunter2")
    assert receiver.subscription == Subscription(("endpoint.*",))
    assert receiver.address == "hooks.example.net"
    assert not any(secret in repr((config, settings)) for secret in ("T0K3N", "hunter2"))


def test_script_and_mail(monkeypatch) -> None:
    script = accepted(notify('type = "script"', 'argv = ["/bin/page", "a b"]', 'services = "*.Example.com."'))
    assert notifier_settings(script, {}).receivers["ops"].channel == Script(("/bin/page", "a b"))
    assert script.notify[0].services == ("*.example.com",)
    lines = (
        'type = "mail"',
        'server = "[2001:db8::1]"',
        'sender = "a@b.test"',
        'to = ["c@d.test", "e@f.test"]',
    )
    mail = accepted(notify(*lines, 'tls = "implicit"', 'user = "u"', 'password = "env:MAIL"'))
    channel = notifier_settings(mail, {"MAIL": "hunter2"}).receivers["ops"].channel
    assert channel == Mail("2001:db8::1", 465, "implicit", "a@b.test", ("c@d.test", "e@f.test"), "u", "hunter2")


@pytest.mark.parametrize(
    ("lines", "channel", "address"),
    [
        (
            ['type = "webhook"', 'url = "https://hooks.test/dns"'],
            Webhook("https://hooks.test/dns"),
            "hooks.test",
        ),
        (['type = "chat"', 'url = "env:CHAT"'], Chat("tgram://T0K3N/1"), "tgram"),
        (['type = "script"', 'argv = ["/bin/page", "T0K3N"]'], Script(("/bin/page", "T0K3N")), "/bin/page"),
        (
            ['type = "mail"', 'server = "mail.test:2525"', 'sender = "a@b.test"', 'to = "c@d.test"'],
            Mail("mail.test", 2525, "starttls", "a@b.test", ("c@d.test",)),
            "c@d.test",
        ),
    ],
)
def test_destination_is_shown_without_secrets(lines, channel, address) -> None:
    receiver = notifier_settings(accepted(notify(*lines)), {"CHAT": "tgram://T0K3N/1"}).receivers["ops"]
    assert receiver.channel == channel
    assert receiver.address == address


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        (['type = "webhook"'], 'a receiver of type "webhook" needs the key "url"'),
        (['type = "webhook"', 'url = "https://u:p@x.test"'], "the URL must not have a password"),
        (['type = "webhook"', 'url = "hooks.test"'], "secrets are not allowed in this file"),
        (['type = "script"', 'argv = ["x"]', 'url = "https://x"'], 'does not support the key "url"'),
        (['type = "script"', "argv = []"], "a length of at least 1"),
        (['type = "script"', 'argv = ["x"]', 'events = "endpoint.dwn"'], 'there is no event "endpoint.dwn"'),
        (
            ['type = "mail"', 'server = "m"', 'sender = "nobody"', 'to = "a@b"'],
            "'nobody' is not a mail address",
        ),
        (
            ['type = "mail"', 'server = "m"', 'sender = "a@b"', 'to = "a@b"', 'user = "u"'],
            "set both user and password",
        ),
        (['type = "pigeon"'], "is not allowed here"),
    ],
)
def test_errors_of_receivers(lines, message) -> None:
    assert any(message in each[2] for each in errors_of(notify(*lines))), errors_of(notify(*lines))


def test_receivers_have_unique_names() -> None:
    text = notify('type = "script"', 'argv = ["x"]')
    second = text.removeprefix(MINIMAL)
    assert [each[2] for each in errors_of(text + second)] == ["another receiver has this name"]


def test_warning_for_unencrypted_mail() -> None:
    lines = ('type = "mail"', 'tls = "none"', 'sender = "a@b"', 'to = "a@b"')
    assert any("not encrypted" in each[2] for each in warnings_of(notify(*lines, 'server = "m.test"')))
    assert warnings_of(notify(*lines, 'server = "127.0.0.1:25"')) == []


def test_receiver_without_secret_is_omitted() -> None:
    text = notify('type = "webhook"', 'url = "env:NOT_SET"') + (
        '[[notify]]\nname = "page"\ntype = "script"\nargv = ["x"]\n'
    )
    assert list(notifier_settings(accepted(text), {}).receivers) == ["page"]


def test_reason_for_omitting_a_receiver_is_kept() -> None:
    settings = notifier_settings(accepted(notify('type = "webhook"', 'url = "env:NOT_SET"')), {})
    assert settings.unreadable == {"ops": "the environment variable NOT_SET is not set (secret env:NOT_SET)"}
