"""Units from the names of metrics."""

import pytest

from edge.telemetry.metric_units import is_counter, unit_of

UNITS = {
    "power_w": "W",
    "Power_Watts": "W",
    "energy_kwh_total": "kWh",
    "energy_watt_hours_total": "Wh",
    "temp_c_mean": "°C",
    "litres_total": "L",
    "gas_m3_total": "m³",
    "pm25_ug_m3": "µg/m³",
    "flow_m3_per_hour": "m³/h",
    "current_a": "A",
    "voltage_a": "",
    "voltage_c": "",
    "power_phase_c": "",
    "price_per_kwh": "",
    "voc_mg_m3": "",
    "wind_speed_ms": "",
    "flow": "",
    "w": "",
    "total": "",
    "": "",
}


@pytest.mark.parametrize(("name", "unit"), UNITS.items())
def test_only_an_unambiguous_suffix_gives_a_unit(name, unit):
    assert unit_of(name) == unit


def test_only_the_end_of_a_name_makes_a_counter():
    assert is_counter("energy_kwh_total")
    assert not is_counter("mem_total_bytes")
