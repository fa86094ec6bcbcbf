"""Imports libraries without those optional parts that only cost time and memory."""

import importlib
import sys
import warnings


def import_without(library: str, optional_modules: tuple[str, ...]) -> None:
    """Import a library as if its optional modules were not installed. Others can import them later."""
    hidden = [name for name in optional_modules if name not in sys.modules]
    sys.modules.update(dict.fromkeys(hidden))  # type: ignore[arg-type]  # None makes an import fail
    try:
        importlib.import_module(library)
    finally:
        for name in hidden:
            del sys.modules[name]


def import_requests() -> None:
    """Import requests without the libraries that guess the encoding of a text. It then assumes UTF-8."""
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "Unable to find acceptable character detection")
        import_without("requests", ("chardet", "charset_normalizer"))
