"""Do what the reader of a guide does in the dashboard: ``guide_login.py USER PASSWORD [--turn-on-totp]``."""

import re
import ssl
import sys

import httpx
import pyotp

URL = "https://192.0.2.1:7380"


def main(user: str, password: str, *options: str) -> None:
    trust = ssl.create_default_context(cafile="/etc/quorumdns/tls/ca.pem")
    with httpx.Client(base_url=URL, verify=trust, headers={"Origin": URL}, timeout=60) as browser:
        response = browser.post("/login", data={"user": user, "password": password})
        assert response.status_code == 303, response.text
        if "--turn-on-totp" in options:
            page = browser.get("/account?two-factor=setup").text
            code = pyotp.TOTP(re.findall(r"<code>([A-Z2-7]{32})</code>", page)[0]).now()
            form = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', page))
            form |= {"action": "totp-on", "step": "commit", "code": code, "confirmation": password}
            response = browser.post("/account", data=form)
            assert response.status_code == 303, response.text


if __name__ == "__main__":
    main(*sys.argv[1:])
