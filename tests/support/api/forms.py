"""Reads and sends the forms of the dashboard."""

import html
import re

import httpx

from tests.support.api.fake_cluster import Api

SERVICE = "/services/www.example.org"


def fields(page: httpx.Response, **more: str) -> dict[str, str]:
    """Return what a form of the page sends."""
    found = re.search(r'name="form_token" value="([0-9a-f]{64})"', page.text)
    assert found is not None
    return {"form_token": found[1]} | more


def send(api: Api, path: str, /, **more: str) -> httpx.Response:
    """Load a page, fill in its form, and submit it."""
    return api.call("POST", path, data=fields(api.get(path), **more))


def button_fields(page: httpx.Response, label: str) -> dict[str, str]:
    """Return what the button with this label sends."""
    (form,) = (form for form in page.text.split("<form") if label in form)
    return dict(re.findall(r'name="(\w+)" value="([^"]*)"', form.partition("</form>")[0]))


def hidden(page: httpx.Response) -> dict[str, str]:
    """Return the values of the hidden inputs and text areas of a preview page."""
    found = re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)"', page.text)
    found += re.findall(r'<textarea name="(\w+)"[^>]*>([^<]*)<', page.text)
    return {name: html.unescape(value) for name, value in found}
