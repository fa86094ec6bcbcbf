"""Request bodies for the maps of client classes."""

import base64
import zlib

from node.zone.class_map import make_layer

LAYER = make_layer([(4, 1 << 24, 2 << 24, 1)])


def map_body(layer: bytes = LAYER) -> dict[str, object]:
    return {"classes": ["eu"], "data": base64.b64encode(zlib.compress(layer)).decode()}
