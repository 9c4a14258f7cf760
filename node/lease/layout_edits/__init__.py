"""Lease rules that matter only during a layout edit.

`succession` keeps a ``strict`` replica and its predecessor from having leases at the same time.
"""
