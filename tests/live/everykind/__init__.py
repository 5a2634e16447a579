"""Every kind of data through every path that moves data, on the engines that differ there."""
