"""The four stages of `node.desired.decide.compute_desired_state`, each a pure function.

1. `resolve`: at which revision may each replica run? The later stages receive its revisions and
   workloads as a `ResolvedReplica`.
2. `ownership`: does it run on this device, or on a neighbour?
3. `interim`: which revision does it run if its update has to wait?
4. `update_holds`: does its update have to wait, and why?
"""
