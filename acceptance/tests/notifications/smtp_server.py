"""An SMTP server that requires TLS and a password, and appends each email to a file.

Usage: smtp_server.py CERTIFICATE KEY MAILBOX. It has STARTTLS on port 587, implicit TLS on port 465, and no TLS on
port 25.
"""

import email
import email.policy
import ssl
import sys
import threading

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

certificate, key, mailbox = sys.argv[1:]
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(certificate, key)


class Handler:
    async def handle_DATA(self, server, session, envelope):
        message = email.message_from_bytes(envelope.content, policy=email.policy.default)
        with open(mailbox, "a") as file:
            print(envelope.rcpt_tos, message["Subject"], message.get_content(), file=file)
        return "250 OK"


def authenticate(server, session, envelope, mechanism, login):
    return AuthResult(success=(login.login, login.password) == (b"gantry", b"p@ss w0rd"), handled=False)


for port, options in [
    (25, {"auth_require_tls": False}),
    (465, {"ssl_context": context, "auth_require_tls": False}),
    (587, {"tls_context": context, "require_starttls": True}),
]:
    Controller(Handler(), hostname="0.0.0.0", port=port, authenticator=authenticate, auth_required=True, **options).start()
threading.Event().wait()
