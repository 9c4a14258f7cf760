"""`edgectl status` against a real hub, with fake devices."""

import json

from tests.support import fake_devices, hubs, registries


def test_status_follows_the_fleet(tmp_path):
    (tmp_path / "registry").mkdir()
    with (
        hubs.site(tmp_path) as site,
        registries.registry(tmp_path / "registry") as registry,
        fake_devices.device_runner() as devices,
    ):

        def deploy(name, replicas):
            path = tmp_path / f"{name}.toml"
            workload = f'image = "{registry.name}/web:1"\nreplicas = {replicas}'
            path.write_text(f'name = "{name}"\n[workload.w]\n{workload}')
            site.edgectl("deploy", str(path))

        def states():
            status = json.loads(site.edgectl("status", "-o", "json", code=None).stdout)
            return {e["name"]: e["state"] for e in (*status["devices"], *status["deployments"])}

        registry.image("web", "1")
        site.edgectl("fleet", "init", "shop", "--no-passphrase")
        proof = site.init()
        site.start()
        site.edgectl("hub", "adopt", site.url, "--fingerprint", proof)
        devices.join("n1", site.edgectl("token", "create", "--site", "a").stdout)
        site.until("n1 is ready", lambda: states() == {"n1": "ready"})
        deploy("web", 1)
        deploy("old", 0)
        assert states() == {"n1": "ready", "web": "healthy", "old": "stopped"}
        assert "stopped" in site.edgectl("status").stdout

        path = tmp_path / "gate.toml"
        workload = f'image = "{registry.name}/web:1"\nevery = "role=gate"'
        path.write_text(f'name = "gate"\n[workload.w]\n{workload}')
        site.edgectl("deploy", str(path), "--allow-unplaced", code=None)
        assert states()["gate"] == "down"
        assert "gate/w" in site.edgectl("doctor", code=1).stdout
        site.edgectl("delete", "gate", "--yes")

        site.edgectl("maintenance", "a", "1h")
        devices.lose("n1")
        site.until("web is down", lambda: states()["web"] == "down")
        assert "n1" in site.edgectl("status", code=1).stdout

        site.edgectl("status", "--context", "nowhere", code=3)
        site.stop()
        assert not site.edgectl("status", code=5).stdout
