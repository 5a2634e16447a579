"""Server modules, such as search and JSON."""
