"""The commits of the releases, as docs/compatibility.md lists them. The repository has no tags.

Tests export these commits with `git archive`, so they need a clone with the full history.
"""

RELEASE_0_1 = "b0045ad"
RELEASE_0_2 = "ce474095"
RELEASE_0_3 = "d4bdac93"
RELEASE_0_4 = "1c9293b6"
RELEASE_0_5 = "7e23ebf62"
RELEASE_0_6 = "f021f13ad"
RELEASES = (RELEASE_0_1, RELEASE_0_2, RELEASE_0_3, RELEASE_0_4, RELEASE_0_5, RELEASE_0_6)
LAST_RELEASE = RELEASES[-1]
