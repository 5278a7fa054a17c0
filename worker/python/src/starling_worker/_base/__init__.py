"""Utilities for all other subpackages. They depend on nothing else in this package."""
