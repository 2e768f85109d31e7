"""A Django project with two modules, for the README's `cleave record`."""

from django.conf import settings
from django.core.management import execute_from_command_line

if __name__ == "__main__":
    settings.configure(ROOT_URLCONF="orders.urls", ALLOWED_HOSTS=["127.0.0.1"])
    execute_from_command_line()
