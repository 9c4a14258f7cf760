from hub.integrations.exposition import Exposition, Metric

UP = Metric(name="tutti_node_up", text="whether it is heard")


def text(found: Exposition) -> str:
    """All of it."""
    return "".join(found.render())


def test_samples_of_a_metric_stand_together() -> None:
    """Prometheus refuses them otherwise."""
    found = Exposition()
    other = Metric(name="tutti_a_total", text="a", kind="counter")
    found.add(UP, 1, {"node": "n1"})
    found.add(other, 2**53, {})
    found.add(UP, 0.25, {"node": "n2"})
    assert text(found) == (
        "# HELP tutti_a_total a\n"
        "# TYPE tutti_a_total counter\n"
        "tutti_a_total 9.00719925474099e+15\n"
        "# HELP tutti_node_up whether it is heard\n"
        "# TYPE tutti_node_up gauge\n"
        'tutti_node_up{node="n1"} 1\n'
        'tutti_node_up{node="n2"} 0.25\n'
    )


def test_what_a_device_says_stays_in_its_label() -> None:
    """It may try to write lines of its own."""
    found = Exposition()
    found.add(UP, 1, {"version": '1"} 1\nforged{a="\\'})
    assert text(found).splitlines()[-1] == (r'tutti_node_up{version="1\"} 1\nforged{a=\"\\"} 1')
    found.add(UP, 1, {"version": "x" * 100_000})
    assert len(text(found).splitlines()[-1]) < 200
