"""Follows a new user through the manual, on hosts in namespaces."""
