"""The unit of an application metric, which its name's suffix gives, as in Prometheus."""

COUNTER_SUFFIX = "_total"
_SUFFIXES_BY_UNIT = {
    "W": "w watt watts",
    "kW": "kw kilowatts",
    "Wh": "wh watt_hours watthours",
    "kWh": "kwh kilowatt_hours",
    "MWh": "megawatt_hours",
    "J": "joules",
    "VA": "va",
    "kVA": "kva",
    "kvar": "kvar",
    "kvarh": "kvarh",
    "V": "v volt volts",
    "mV": "mv millivolts",
    "A": "amps amperes current_a",
    "mA": "milliamps current_ma",
    "Ah": "ah amp_hours",
    "Hz": "hz hertz",
    "°C": "c celsius degc",
    "°F": "fahrenheit degf temp_f temperature_f",
    "K": "kelvin",
    "%": "percent pct",
    "ppm": "ppm",
    "ppb": "ppb",
    "µg/m³": "ugm3 ug_m3",
    "Pa": "pa pascals",
    "hPa": "hpa",
    "kPa": "kpa",
    "bar": "bar",
    "mbar": "mbar",
    "psi": "psi",
    "m³": "m3 cubic_meters cubic_metres",
    "m³/h": "m3h m3_h m3_per_hour",
    "L": "litres liters",
    "L/min": "lpm l_min litres_per_minute liters_per_minute",
    "m": "metres meters",
    "cm": "cm",
    "mm": "mm",
    "km": "km",
    "m/s": "m_s metres_per_second meters_per_second",
    "km/h": "kmh km_h",
    "g": "grams",
    "kg": "kg kilograms",
    "lx": "lx lux",
    "dB": "db",
    "dBm": "dbm",
    "rpm": "rpm",
    "B": "bytes",
    "B/s": "bytes_per_second",
    "ms": "ms milliseconds",
    "s": "seconds",
    "min": "minutes",
    "h": "hours",
}
"""Leaves out ambiguous suffixes, such as ``_a`` (a phase), ``_min`` and ``_mwh`` (milli, mega)."""
_UNITS = {name: unit for unit, names in _SUFFIXES_BY_UNIT.items() for name in names.split()}
_AGGREGATION_WORDS = frozenset({"total", "mean", "now"})
_PHASE_WORDS = frozenset(
    {"phase", "line", "channel", "voltage", "current", "power", "energy", "zone", "room"}
)
"""Before ``_c``, these show that it is the third of several, and no temperature."""


def unit_of(name: str) -> str:
    """Return the symbol of a metric's unit, such as ``kWh``, or "" if its name has none."""
    words = name.lower().split("_")
    if words[-1] in _AGGREGATION_WORDS:
        words.pop()
    for start in range(len(words)):  # the longest suffix first
        if unit := _UNITS.get("_".join(words[start:])):
            return "" if _is_misleading(words[:start], words[start:]) else unit
    return ""


def is_counter(name: str) -> bool:
    return name.endswith(COUNTER_SUFFIX)


def with_unit(number: str, name: str) -> str:
    """Append a metric's unit to a formatted number."""
    unit = unit_of(name)
    return f"{number} {unit}" if number and unit else number


def _is_misleading(before: list[str], suffix: list[str]) -> bool:
    if not before:
        return len("".join(suffix)) == 1
    is_ratio = before[-1] == "per" or (suffix == ["m3"] and before[-1] in {"g", "mg", "kg"})
    return is_ratio or (suffix == ["c"] and before[-1] in _PHASE_WORDS)
