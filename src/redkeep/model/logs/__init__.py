"""Events from the logs of servers, systemd and the kernel, and their order."""
