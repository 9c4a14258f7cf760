"""The hub: schedules the deployments that operators signed onto the fleet's devices."""
