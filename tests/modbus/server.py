"""A Modbus RTU server on the given serial port. Its registers count the reads, which it prints."""

import sys

from pymodbus.datastore import ModbusSequentialDataBlock, ModbusServerContext, ModbusSlaveContext
from pymodbus.server import StartSerialServer
from pymodbus.transaction import ModbusRtuFramer


class Counter(ModbusSequentialDataBlock):
    """Registers whose value rises with each read."""

    reads = 0

    def getValues(self, _address, count=1):
        """Count a read, and return the count."""
        self.reads += 1
        print(self.reads, flush=True)
        return [self.reads % 65536] * count


unit = ModbusSlaveContext(hr=Counter(0, [0]), zero_mode=True)
context = ModbusServerContext(slaves={1: unit}, single=False)
StartSerialServer(context=context, framer=ModbusRtuFramer, port=sys.argv[1])
