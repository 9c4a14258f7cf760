"""What the rules must know about neighbours with release 0.3.0, and about the records that it made.

* `restore_point_support`: which neighbours keep no restore points, and what they must not be sent.
* `unlinked_histories`: whether that release has begun a second history for a volume.

The stored and gossiped formats stay readable for older releases too. `model.notices` and
`runtime.record_files` explain how.
"""
