"""The steps of `edgectl deploy`: load, plan, confirm, sign, submit and watch."""
