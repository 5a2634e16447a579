"""Which server software a deployment gets, and changes of its version."""
