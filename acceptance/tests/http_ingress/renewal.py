"""A client that trusts an ACME server's authority, and asks for a page until all nodes have a newer certificate."""

import itertools
import socket
import ssl
import sys
import time
import urllib.request

_, _, acme, its_certificate, host, *addresses = sys.argv
of_acme = ssl.create_default_context(cafile=its_certificate)
authority = urllib.request.urlopen(f"https://{acme}/roots/0", context=of_acme).read().decode()
trusted = ssl.create_default_context(cadata=authority)


def ask(address):
    """Returns the certificate's number and its end, after it was checked."""
    with socket.create_connection((address, 443), timeout=5) as plain:
        with trusted.wrap_socket(plain, server_hostname=host) as secure:
            secure.sendall(f"GET / HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
            answer = secure.recv(1 << 16)
            assert answer.startswith(b"HTTP/1.1 200"), answer
            certificate = secure.getpeercert()
            return certificate["serialNumber"], ssl.cert_time_to_seconds(certificate["notAfter"])


old, end = ask(addresses[0])
renewed = set()
for count, address in enumerate(itertools.cycle(addresses)):
    if ask(address)[0] != old:
        renewed.add(address)
    if len(renewed) == len(addresses):
        break
    time.sleep(0.02)
left = end - time.time()
assert left > 0, f"the old certificate ended {-left:.1f} s ago"
print(f"  {count} requests, and a newer certificate {left:.1f} s before the end of the old one")
