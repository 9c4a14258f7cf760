"""The two servers of `edgectl dashboard`: the proxy for the hub's pages, and the console."""
