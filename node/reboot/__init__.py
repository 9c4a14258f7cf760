"""Planned reboots: waits until the site can spare this device, and hands over its work.

`rules` decides whether the device may go down, and `coordinator` carries out the steps.
"""
