"""Adapters for programs and files of earlier releases. Only entry points import them."""
