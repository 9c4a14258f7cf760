from hub.integrations.exposition import Metric, MetricsPage

UP = Metric(name="tutti_node_up", text="whether it reports")


def text(exposition: MetricsPage) -> str:
    return "".join(exposition.render())


def test_groups_samples_by_metric() -> None:
    """Prometheus rejects them otherwise."""
    exposition = MetricsPage()
    other = Metric(name="tutti_a_total", text="a", kind="counter")
    exposition.add_sample(UP, 1, {"node": "n1"})
    exposition.add_sample(other, 2**53, {})
    exposition.add_sample(UP, 0.25, {"node": "n2"})
    assert text(exposition) == (
        "# HELP tutti_a_total a\n"
        "# TYPE tutti_a_total counter\n"
        "tutti_a_total 9.00719925474099e+15\n"
        "# HELP tutti_node_up whether it reports\n"
        "# TYPE tutti_node_up gauge\n"
        'tutti_node_up{node="n1"} 1\n'
        'tutti_node_up{node="n2"} 0.25\n'
    )


def test_escapes_and_truncates_label_values() -> None:
    exposition = MetricsPage()
    exposition.add_sample(UP, 1, {"version": '1"} 1\nforged{a="\\'})
    assert text(exposition).splitlines()[-1] == (
        r'tutti_node_up{version="1\"} 1\nforged{a=\"\\"} 1'
    )
    exposition.add_sample(UP, 1, {"version": "x" * 100_000})
    assert len(text(exposition).splitlines()[-1]) < 200
