"""The proxy with which client_trial.py delays or loses an order of an OUCH client."""

import socket
import threading
from contextlib import suppress

from sites import GATEWAY


class Relay(threading.Thread):
    """Forwards one client's connections to the gateway, and can stop an order in flight."""

    def __init__(self):
        super().__init__(daemon=True)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = "%s:%d" % self.listener.getsockname()
        self.released = threading.Event()
        self.released.set()
        self.symbol = self.stopped_ref = None
        self.start()

    def stop_next_order(self, symbol, disconnect):
        """Until `released` is set again, the order is delayed or lost with its connection, and new connections are closed."""
        self.stopped_ref, self.disconnect = None, disconnect
        self.symbol = symbol.ljust(8).encode()

    def run(self):
        while True:
            client, _ = self.listener.accept()
            threading.Thread(target=self.serve, args=[client], daemon=True).start()

    def serve(self, client):
        with client, suppress(OSError), socket.create_connection(GATEWAY) as gateway:
            if self.released.is_set():
                for end in (client, gateway):
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=self.forward_responses, args=[gateway, client], daemon=True).start()
                try:
                    self.forward_requests(client, gateway)
                finally:
                    gateway.shutdown(socket.SHUT_RDWR)

    def forward_requests(self, client, gateway):
        with client.makefile("rb") as packets:
            while length := packets.read(2):
                packet = packets.read(int.from_bytes(length))
                # Unsequenced Data with an Enter Order.
                if packet[:2] == b"UO" and packet[11:19] == self.symbol:
                    self.released.clear()
                    self.symbol, self.stopped_ref = None, int.from_bytes(packet[2:6])
                    if self.disconnect:
                        return client.shutdown(socket.SHUT_RDWR)
                    self.released.wait()
                gateway.sendall(length + packet)

    @staticmethod
    def forward_responses(gateway, client):
        with suppress(OSError):
            while received := gateway.recv(1 << 16):
                client.sendall(received)
        with suppress(OSError):
            client.shutdown(socket.SHUT_RDWR)
