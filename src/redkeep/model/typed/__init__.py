"""Reads what people type or paste: text, sizes, time zones, addresses, certificates and webhooks."""
