"""Makes Apprise's plugin for Matrix last for many messages, and send no plain text to an encrypted room.

By itself, the plugin publishes keys even for a room without encryption, which replaces those of a person's client if
the token comes from there. And it sends plain text if it cannot publish them, or cannot read the settings of the room.
It also creates a room or an account that it does not find, and then reports as sent what nobody reads.
"""

import hmac
import re
import sys
import time
from base64 import b64encode
from functools import partial
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

_CACHE_S = 60
"""Seconds until the server is asked again who reads an encrypted room. Apprise would wait 20 days."""
_ROOM_ID_WITHOUT_SERVER = re.compile(r"![A-Za-z0-9_-]{43}")
"""From room version 12 on, the ID of a room is the hash of its first event."""


def adapt_matrix(plugin: Any) -> None:
    """Prepare a new plugin. Its ``notify`` then raises ``ValueError`` instead of sending without encryption."""
    plugin.default_cache_expiry_sec = _CACHE_S
    vars(plugin).update(
        rooms_of_url=tuple(plugin.rooms),
        _logout=lambda: None,  # it would log out in whichever thread drops it, even in the event loop
        # Only the verification of the device needs its keys before the room is known.
        _e2ee_setup=lambda: not plugin.autoverify or _publish_keys(plugin),
        _e2ee_room_encrypted=partial(_prepare_room, plugin),
        _register=lambda: False,
        _fetch=partial(_fetch, plugin),
        _room_join=partial(_join_room, plugin, appends_server=plugin.hsreq),
    )
    if plugin.password and not plugin.user:
        plugin._e2ee_account = _derive_keys(plugin)  # noqa: SLF001


def begin_matrix_message(plugin: Any) -> None:
    """Forget what must not last from the previous message."""
    # With a token, Apprise would repeat the ID, and the server would drop the message as a duplicate.
    plugin.transaction_id = time.time_ns()
    # If the server has not named the account, Apprise has only guessed its domain.
    plugin.home_server = plugin.user_id and plugin.home_server
    # Without a room in the URL, Apprise would keep the rooms that the account was in at the first message.
    plugin.rooms = list(plugin.rooms_of_url)
    plugin.lacks_room = False


def _fetch(plugin: Any, path: str, *args: Any, **options: Any) -> Any:
    """Send a request, unless it creates a room. Then set ``lacks_room``, and let the plugin go on to other rooms."""
    if path == "/createRoom":
        plugin.lacks_room = True
        return False, {}, HTTPStatus.FORBIDDEN
    return type(plugin)._fetch(plugin, path, *args, **options)  # noqa: SLF001


def _join_room(plugin: Any, room: str, *, appends_server: bool) -> Any:
    """Join a room; return its ID, or None."""
    plugin.hsreq = appends_server and not _ROOM_ID_WITHOUT_SERVER.fullmatch(room)
    return type(plugin)._room_join(plugin, room)  # noqa: SLF001


def _derive_keys(plugin: Any) -> Any:
    """Return the keys of a token's device, which are the same on every node and after every restart.

    Clients ignore a device whose keys have changed, and Apprise's persistent store would give each node its own. The
    server knows the token, but these keys do not decrypt a message: each Olm session also has a random key.
    """
    token = plugin.password.encode()
    keys = [
        hmac.digest(token, b"quorumdns matrix " + purpose, "sha256") for purpose in (b"identity", b"signing")
    ]
    return sys.modules[type(plugin).__module__].MatrixOlmAccount(*(b64encode(key).decode() for key in keys))


def _prepare_room(plugin: Any, room_id: str) -> bool:
    """Return whether the message for a room will be encrypted. Raises ``ValueError``."""
    path = f"/rooms/{quote(room_id, safe='')}/state/m.room.encryption"
    is_found, settings, status = plugin._fetch(path, method="GET")  # noqa: SLF001
    if not is_found and status != HTTPStatus.NOT_FOUND:
        raise ValueError("the settings of the room are unknown")
    return bool(is_found and settings) and _publish_keys(plugin)


def _publish_keys(plugin: Any) -> bool:
    """Return whether the account can encrypt. Raises ``ValueError``."""
    if (
        plugin.user_id and not plugin.device_id
    ):  # such as an application service, which would get no alert at all
        return False
    if not type(plugin)._e2ee_setup(plugin):  # noqa: SLF001
        raise ValueError("the keys of the device are not published")
    return True
