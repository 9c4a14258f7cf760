"""A deployment whose workloads must be updated in order."""

MANIFEST = """
name = "NAME"
together = true

[workload.db]
image = "REGISTRY/web:1"
command = ["sh", "-c", '''
trap 'busybox sleep 1; exit' TERM
busybox sleep 2; busybox mkdir -p /tmp/w; echo dbVERSION > /tmp/w/index.html
busybox httpd -f -p 80 -h /tmp/w & wait''']
serves = [80]
volumes = ["db:/db"]
health = { tcp = ":80", every = "1s", start_period = "1m" }

[workload.migrate]
image = "REGISTRY/web:1"
command = ["sh", "-c", "busybox wget -qO- http://db/ | busybox grep dbVERSION && CHECK"]
volumes = ["state:/state"]
needs = ["db"]
run = {}

[workload.api]
image = "REGISTRY/web:1"
command = ["sh", "-c", '''
trap exit TERM; busybox mkdir -p /tmp/w; echo apiVERSION > /tmp/w/index.html
busybox httpd -f -p 80 -h /tmp/w & wait''']
ports = ["8080:80"]
health = { tcp = ":80", every = "1s", start_period = "1m" }
needs = ["db", "migrate"]
"""
