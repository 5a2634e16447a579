"""One file for each command, with its options, questions and output. A command's docstring is its help text."""
