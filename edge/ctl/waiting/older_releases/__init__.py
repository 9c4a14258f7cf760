"""Infers the progress that hubs and devices of older releases do not report."""
