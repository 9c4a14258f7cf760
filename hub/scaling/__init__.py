"""Open this to change when load makes more or fewer replicas of a workload."""
