"""The device's side of remote calls: exec, cp, logs, port-forward and volumes.

`handlers.HANDLERS` maps the name of a call to its handler. The package is
imported when the first call arrives.
"""
