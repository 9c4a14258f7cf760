"""Turns a request into a submitted revision; `edge.ctl.deploy.pipeline` runs the steps."""
