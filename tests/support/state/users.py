"""Commands on users and their tokens."""

from node.state.machine import apply_entry
from node.state.model.command import Command, Entry
from node.state.model.command_types import ApiToken
from node.state.state import Accepted, State

HASH = f"$argon2id$v=19$m=19456,t=2,p=1${'a' * 22}${'b' * 43}"


def run(state: State, *commands: Command, at_ms: int = 7) -> State:
    for command in commands:
        applied = apply_entry(state, state.index + 1, Entry(command, at_ms, "admin"))
        assert isinstance(applied.result, Accepted), applied.result
        state = applied.state
    return state


def token(name: str, *scopes: str, expires_ms: int = 0) -> ApiToken:
    return ApiToken(name, bytes(32), scopes, expires_ms)


def names(state: State) -> list[str]:
    return [each.spec.name for each in state.users["alice"].tokens]
