"""Secrets in edgectl: chooses the recipients, and seals each value for them."""
