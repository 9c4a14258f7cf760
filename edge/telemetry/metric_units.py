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
_MISLEADING_AFTER = {
    "c": {"phase", "line", "channel", "voltage", "current", "power", "energy", "zone"},
    "m3": {"g", "mg", "kg"},
    "ms": {"speed", "wind", "gust"},
    "v": {"phase", "current"},
    "w": {"phase", "current", "voltage"},
}
"""Suffix → the words after which it means something else, as in ``voltage_c``."""


def unit_of(name: str) -> str:
    """Return the symbol of a metric's unit, such as ``kWh``, or "" if its name has none."""
    words = name.lower().split("_")
    if words[-1] in _AGGREGATION_WORDS:
        words.pop()
    for start in range(len(words)):  # the longest suffix first
        suffix = "_".join(words[start:])
        if suffix in _UNITS:
            previous = words[start - 1] if start else ""
            return "" if _is_misleading(previous, suffix) else _UNITS[suffix]
    return ""


def is_counter(name: str) -> bool:
    return name.endswith(COUNTER_SUFFIX)


def with_unit(number: str, name: str) -> str:
    """Append a metric's unit to a formatted number."""
    unit = unit_of(name)
    return f"{number} {unit}" if number and unit else number


def _is_misleading(previous: str, suffix: str) -> bool:
    if not previous:
        return len(suffix) == 1
    return previous == "per" or previous in _MISLEADING_AFTER.get(suffix, ())
