"""A module that is imported during a request."""

NAME = "late"
