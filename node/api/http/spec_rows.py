"""Which responses have the keys of a ``Spec``, for OpenAPI and ``?fields=``."""

from node.api_types.services import EndpointRow
from node.health.service import Endpoint
from node.util.fields import Spec

SPEC_IN_ROW: dict[type, type[Spec]] = {EndpointRow: Endpoint}
"""Responses that have the keys of a ``Spec`` beside their own."""
