"""The proxies of ``endpoint:``, which give applications one address."""
