"""Who becomes the primary: in a switchover, after a loss, and in an outage that does not end by itself."""
