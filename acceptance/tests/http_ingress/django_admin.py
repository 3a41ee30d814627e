"""Django's admin site under Gunicorn, with the usual settings for a proxy that terminates TLS.

Gunicorn itself serves HTTPS if it finds a certificate in a secret.
"""

import datetime
import os
import sys
import zoneinfo

import django
from django.conf import settings
from django.contrib import admin, auth
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.urls import path
from gunicorn.app.wsgiapp import run

CERTIFICATE = "/run/secrets/backend.pem"

# The image has no time zone database.
zoneinfo.ZoneInfo = {"UTC": datetime.UTC}.get

settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=[".example"],
    ROOT_URLCONF=__name__,
    STATIC_URL="/static/",
    TIME_ZONE="UTC",
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),
    SESSION_COOKIE_SECURE=True,
    CSRF_COOKIE_SECURE=True,
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "/dev/shm/db.sqlite3"}},
    INSTALLED_APPS=[f"django.contrib.{name}" for name in ["admin", "auth", "contenttypes", "sessions", "messages"]],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
    ],
    TEMPLATES=[
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "APP_DIRS": True,
            "OPTIONS": {
                "context_processors": [
                    "django.template.context_processors.request",
                    "django.contrib.auth.context_processors.auth",
                    "django.contrib.messages.context_processors.messages",
                ]
            },
        }
    ],
)
django.setup()
urlpatterns = [path("admin/", admin.site.urls)]
call_command("migrate", verbosity=0)
auth.get_user_model().objects.create_superuser("ada", password="test")
application = get_wsgi_application()

tls = [f"--certfile={CERTIFICATE}"] if os.path.exists(CERTIFICATE) else []
sys.argv[1:] = ["--bind=0.0.0.0:8000", "--threads=4", "--worker-tmp-dir=/dev/shm", *tls, "__main__:application"]
run()
