"""The manual's rules for common sensors, and messages in those products' formats."""

import json
import re
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

from tests.support import manual

CELSIUS = "temp_celsius"


def manual_rules() -> str:
    section = manual.section("reference/manifest.md#rules-for-common-sensors")
    (rules,) = re.findall(r"```toml\n(.*?)```", section, re.DOTALL)
    return rules


def rtl_433(number: int, celsius: float, at: float) -> tuple[str, str]:
    local = datetime.fromtimestamp(at, ZoneInfo("Europe/Berlin"))
    event = {"time": f"{local:%F %T}", "model": "Nexus-TH", "id": number, "channel": 1}
    return "rtl_433/pi/events", json.dumps(event | {"battery_ok": 1, "temperature_C": celsius})


def zigbee2mqtt(name: str, celsius: float, at: float) -> tuple[str, str]:
    seen = f"{datetime.fromtimestamp(at, UTC):%FT%T}.000Z"
    state = {"battery": 97, "last_seen": seen, "linkquality": 120, "temperature": celsius}
    return f"zigbee2mqtt/{name}", json.dumps(state)


def tag_list(tags: dict[str, float], at: float) -> tuple[str, str]:
    values = [{"id": name, "v": v, "q": True, "t": int(at * 1000)} for name, v in tags.items()]
    return "iotgateway", json.dumps({"timestamp": int(at * 1000), "values": values})


def batch(name: str, celsius_by_time: dict[float, float]) -> tuple[str, str]:
    items = celsius_by_time.items()
    entries = [{"ts": int(at * 1000), "values": {"temperature": value}} for at, value in items]
    return f"loggers/{name}", json.dumps(entries)


def current_messages(now: float) -> list[tuple[tuple[str, str], dict[tuple[str, str], float]]]:
    """Return topics with their payloads, and the values that they give by sensor and metric."""
    tasmota = {
        "Time": "2027-01-03T12:00:00",
        "DS18B20-1": {"Id": "01144A0CB2AA", "Temperature": -19.5},
        "DS18B20-2": {"Id": "0316A279C1FF", "Temperature": 4.5},
        "ENERGY": {"TotalStartTime": "2026-01-01T00:00:00", "Total": 12.345, "Power": 61},
        "TempUnit": "C",
    }
    bridge = {"ZbReceived": {"0x8FD8": {"Device": "0x8FD8", "Temperature": -21, "Endpoint": 1}}}
    switch = {"id": 0, "apower": 12.5, "aenergy": {"total": 1234.5, "minute_ts": int(now)}}
    status = {"ts": now, "switch:0": switch, "temperature:100": {"id": 100, "tC": -17, "tF": 1.4}}
    shelly = {"src": "pump", "dst": "pump/events", "method": "NotifyStatus", "params": status}
    uplink = {
        "time": f"{datetime.fromtimestamp(now, UTC):%FT%T}.396352377+00:00",
        "deviceInfo": {"deviceName": "truck-7", "devEui": "a84041000181c61d", "tags": {}},
        "fCnt": 90,
        "object": {"temperature": 3.25},
        "rxInfo": [{"gatewayId": "0016c001f153a14c", "rssi": -57}],
    }
    tags = {"Line.Oven.Temperature": 180, "Line.Belt.Speed": 2, "Line.Tunnel.Temperature": -30}
    return [
        (zigbee2mqtt("freezer-1", -18.2, now), {("freezer-1", CELSIUS): -18.2}),
        (
            ("tele/plug/SENSOR", json.dumps(tasmota)),
            {
                ("plug", "power_watts"): 61,
                ("plug", "energy_kwh_total"): 12.345,
                ("plug/DS18B20-1", CELSIUS): -19.5,
                ("plug/DS18B20-2", CELSIUS): 4.5,
            },
        ),
        (("tele/bridge/SENSOR", json.dumps(bridge)), {("0x8FD8", CELSIUS): -21}),
        (("shellies/kitchen/sensor/gas", "heavy"), {("kitchen", "gas_level"): 2}),
        (
            ("pump/events/rpc", json.dumps(shelly)),
            {
                ("pump/switch:0", "power_watts"): 12.5,
                ("pump/switch:0", "energy_wh_total"): 1234.5,
                ("pump/temperature:100", CELSIUS): -17,
            },
        ),
        (("chest/sensor/temperature/state", "-22.5"), {("chest", CELSIUS): -22.5}),
        (rtl_433(11, 6, now), {("Nexus-TH/11", CELSIUS): 6}),
        (rtl_433(12, -20, now), {("Nexus-TH/12", CELSIUS): -20}),
        (
            ("application/17c82e96/device/a84041000181c61d/event/up", json.dumps(uplink)),
            {("truck-7", CELSIUS): 3.25},
        ),
        (
            tag_list(tags, now),
            {("Line.Oven.Temperature", CELSIUS): 180, ("Line.Tunnel.Temperature", CELSIUS): -30},
        ),
        (batch("van", {now: -25}), {("van", CELSIUS): -25}),
    ]
