"""Runs ordinary Python code in a component. A project rarely needs to change this package."""
