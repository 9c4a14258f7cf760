"""Autoscaling: adjusts a workload's replica count to its CPU load."""
