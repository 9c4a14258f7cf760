"""Container images on the device: pulls, integrity checks and garbage collection.

* `puller` pulls images, and `pull_route` decides whether it uses the `registry_proxy`.
* `sharing` decides which device of a site downloads an image for the others.
* `retention` decides which images `garbage_collection` removes.
* `repair` pulls an image again if `damage` finds it corrupt.
"""
