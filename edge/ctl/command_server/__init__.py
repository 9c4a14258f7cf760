"""The command server, which makes short commands start fast while a key is unlocked.

Imports take most of a short command's time, so one preloaded `edgectl` process waits;
it has no key and knows no fleet. The `client` sends it the arguments, streams, working
directory and environment, and the `server` forks to run the command. If the two
processes differ, or anything fails before the fork, the command runs in its own
process.
"""
