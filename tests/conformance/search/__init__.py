"""Searches the combinations of features; ../search.md describes it."""
