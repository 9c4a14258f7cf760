import pytest

from edge.api.alerts import AlertRow
from hub.dashboard import redaction


@pytest.mark.parametrize("kind", ["metric-limit", "metric-missing"])
def test_a_redacted_alert_says_only_that_it_is_about_a_sensor(kind):
    alert = AlertRow(id="a", kind=kind, text="freezer-1 temp_c is 7", began_at=1)
    text = redaction.redact_alert(alert).text
    assert "sensor" in text
    assert "freezer" not in text
