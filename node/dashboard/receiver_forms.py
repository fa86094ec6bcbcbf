"""The services that the dashboard has a form for, and the Apprise URLs that their fields stand for."""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from urllib.parse import quote, urlencode, urlsplit

from node.api.http.problem_details import invalid_body


@dataclass(frozen=True, slots=True)
class ChatField:
    """A part of a chat service's URL. Secret parts need a ``name`` that ``fields_to_repeat`` encrypts."""

    name: str
    label: str
    hint: str
    pattern: str = ".+"
    example: str = ""
    is_secret: bool = True
    is_required: bool = True


@dataclass(frozen=True, slots=True)
class ReceiverForm:
    """The form for one service. Mail and webhooks have the fields of ``NotifyTable`` in place of ``fields``."""

    title: str
    about: str
    type: str = "chat"
    destination: str = ""
    """Pattern of the ``destination`` of its receivers: the scheme of an Apprise URL, or the host of an HTTPS one."""
    fields: tuple[ChatField, ...] = ()
    make_url: Callable[[Mapping[str, str]], str] = lambda values: values["url"]

    def read_url(self, sent: Mapping[str, str]) -> str:
        """Return the URL for the fields of a form. Raises ``Problem``, which repeats no secret."""
        values = {field.name: sent.get(field.name, "") for field in self.fields}
        errors = []
        for field in self.fields:
            if not values[field.name]:
                if field.is_required:
                    errors.append((f"/{field.name}", "fill in this field"))
            elif not re.fullmatch(field.pattern, values[field.name]):
                errors.append((f"/{field.name}", f"this should look like {field.example}"))
        if errors:
            raise invalid_body(errors)
        return self.make_url(values)


def _ntfy_url(values: Mapping[str, str]) -> str:
    server = urlsplit(values["server"] or "https://ntfy.sh")
    scheme = "ntfys" if server.scheme == "https" else "ntfy"
    # Without the mode, Apprise may take the host for a topic at ntfy.sh.
    query = {"mode": "private"} | ({"auth": "token", "token": values["token"]} if values["token"] else {})
    return f"{scheme}://{server.netloc}/{values['secret']}?{urlencode(query)}"


def _webhook_field(hint: str, pattern: str, example: str) -> tuple[ChatField]:
    return (ChatField(name="url", label="Webhook URL", hint=hint, pattern=pattern, example=example),)


RECEIVER_FORMS = {
    "slack": ReceiverForm(
        "Slack",
        "Post to a channel",
        destination=r"slack|hooks\.slack(-gov)?\.com",
        fields=_webhook_field(
            "In your Slack app, open Incoming Webhooks and add one for the channel",
            r"https://hooks\.slack(-gov)?\.com/\S+",
            "https://hooks.slack.com/services/…",
        ),
    ),
    "discord": ReceiverForm(
        "Discord",
        "Post to a channel",
        destination=r"discord|discord(app)?\.com",
        fields=_webhook_field(
            "In the channel's settings, open Integrations, then Webhooks",
            r"https://discord(app)?\.com/api/webhooks/\S+",
            "https://discord.com/api/webhooks/…",
        ),
    ),
    "telegram": ReceiverForm(
        "Telegram",
        "Send messages from a bot",
        destination="tgram",
        fields=(
            ChatField(
                name="token",
                label="Bot token",
                hint="@BotFather gives you one",
                pattern=r"\d+:[\w-]+",
                example="123456789:AAE…",
            ),
            ChatField(
                name="chat",
                label="Chat ID",
                hint="The number of a user, group or channel that the bot may write to",
                pattern=r"-?\d+|@\w+",
                example="-1001234567890",
                is_secret=False,
            ),
        ),
        make_url=lambda values: f"tgram://{values['token']}/{quote(values['chat'])}",
    ),
    "teams": ReceiverForm(
        "Microsoft Teams",
        "Post through a workflow",
        destination=r"workflows?|.+\.(logic\.azure|powerplatform)\..+",
        fields=_webhook_field(
            "In the channel's menu, open Workflows and create one that receives webhooks",
            r"https://\S+/workflows/\S+",
            "https://…/workflows/…",
        ),
    ),
    "ntfy": ReceiverForm(
        "ntfy",
        "Push to phones and desktops",
        destination="ntfys?",
        fields=(
            ChatField(
                name="secret",
                label="Topic",
                hint="On a public server, anyone who guesses the topic can read it",
                pattern=r"[A-Za-z0-9_-]{1,64}",
                example="dns-alerts-7f3k",
            ),
            ChatField(
                name="server",
                label="Server",
                hint="Leave empty for ntfy.sh",
                pattern=r"https?://[\w.-]+(:\d+)?/?",
                example="https://ntfy.example.com",
                is_secret=False,
                is_required=False,
            ),
            ChatField("token", "Access token", "Only for protected topics", is_required=False),
        ),
        make_url=_ntfy_url,
    ),
    "pushover": ReceiverForm(
        "Pushover",
        "Push to phones",
        destination="pover",
        fields=(
            ChatField(
                name="secret",
                label="User or group key",
                hint="Shown on your Pushover dashboard",
                pattern="[A-Za-z0-9]+",
                example="u7Kd2…",
            ),
            ChatField(
                name="token",
                label="API token",
                hint="Create an application at Pushover to get one",
                pattern="[A-Za-z0-9]+",
                example="a9Xm4…",
            ),
        ),
        make_url=lambda values: f"pover://{values['secret']}@{values['token']}",
    ),
    "pagerduty": ReceiverForm(
        "PagerDuty",
        "Open and resolve incidents",
        destination="pagerduty",
        fields=(
            ChatField(
                name="secret",
                label="Integration key",
                hint="Add an Events API v2 integration to your PagerDuty service",
                pattern="[A-Za-z0-9]+",
                example="e93fac04…",
            ),
            ChatField(
                name="region",
                label="Region",
                hint="Enter eu for an account in Europe",
                pattern="us|eu",
                example="eu",
                is_secret=False,
                is_required=False,
            ),
        ),
        # Apprise wants an API key too, which the Events API does not need.
        make_url=lambda values: f"pagerduty://{values['secret']}@unused?region={values['region'] or 'us'}",
    ),
    "mail": ReceiverForm("Email", "Send through your mail server", "mail"),
    "webhook": ReceiverForm("Webhook", "Post JSON to your own URL", "webhook"),
    "chat": ReceiverForm(
        "Other service",
        "Matrix, Gotify, Mattermost and more",
        fields=(
            ChatField(
                "url",
                "Apprise URL",
                "For Google Chat, Gotify, Matrix, Mattermost, Rocket.Chat, Signal, Webex or Zulip",
                example="gotifys://gotify.example.com/TOKEN",
            ),
        ),
    ),
}
"""The forms by their key in the address. Each type of receiver, except for scripts, is also a key."""


def find_form_key(receiver_type: str, destination: str) -> str:
    """Return the key of the form for an existing receiver; its type if no service matches."""
    for key, form in RECEIVER_FORMS.items():
        if form.type == receiver_type and form.destination and re.fullmatch(form.destination, destination):
            return key
    return receiver_type
