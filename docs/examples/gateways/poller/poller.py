"""Reads an energy meter over Modbus TCP, and publishes its values to the site's broker."""

import json
import os
import time

from paho.mqtt import publish
from pymodbus.client import ModbusTcpClient
from pymodbus.exceptions import ModbusException

REGISTERS = {"power": 12, "energy": 72}
"""The input registers with watts and kilowatt-hours, as 32-bit floats. See your meter's manual."""
INTERVAL = 10


def read_value(meter: ModbusTcpClient, register: int) -> float:
    """Return the number in two registers."""
    response = meter.read_input_registers(register, count=2)
    if response.isError():
        raise ModbusException(f"register {register}: {response}")
    return round(meter.convert_from_registers(response.registers, meter.DATATYPE.FLOAT32), 3)


def main() -> None:
    """Poll for ever. A meter that stays silent raises the alert `missing_for`."""
    while True:
        try:
            with ModbusTcpClient(os.environ["METER"]) as meter:
                values = {name: read_value(meter, each) for name, each in REGISTERS.items()}
            message = json.dumps({"name": "main", "time": time.time(), **values})
            publish.single("meters", message, qos=1, hostname="mqtt")
        except (ModbusException, OSError) as error:
            print(f"no reading: {error}")
        time.sleep(INTERVAL)


if __name__ == "__main__":
    main()
