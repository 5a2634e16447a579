"""The values that all other packages share, by subject, with the pure code that parses them and words them."""
