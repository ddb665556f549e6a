"""Prints the VMs and a console ticket as libgovirt gets them. Runs with Debian's Python, which has the bindings."""

import json
import sys
from pathlib import Path

import gi

gi.require_version("GoVirt", "1.0")
from gi.repository import GoVirt

engine, user, name = sys.argv[1:]
proxy = GoVirt.Proxy.new(engine)
proxy.set_properties(username=user, password=Path("password").read_text(), ssl_ca_file=str(Path("ca.pem").resolve()))
vms = proxy.fetch_api().get_vms()
vms.fetch(proxy)
vm = vms.lookup_resource(name)
vm.get_ticket(proxy)
display = vm.props.display.props
print(
    json.dumps([sorted(vms.get_resources()), vm.props.state.value_nick, display.address, display.port, display.ticket])
)
