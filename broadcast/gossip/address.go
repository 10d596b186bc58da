package gossip

import (
	"bufio"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
)

// outward returns the IP address to advertise for a node that listens on all interfaces. It prefers the source address
// of the route to a seed, because the seeds must be able to reply. Otherwise it picks an interface's address,
// preferably that of the default route.
func outward(seeds []netip.AddrPort) net.IP {
	for _, seed := range seeds {
		if source := sourceTo(seed); usable(source) {
			return source.AsSlice()
		}
	}
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil
	}
	standard := defaultInterfaces()
	var best netip.Addr
	rank := -1
	for _, i := range interfaces {
		addresses, err := i.Addrs()
		if err != nil || i.Flags&net.FlagUp == 0 {
			continue
		}
		for _, a := range addresses {
			prefix, err := netip.ParsePrefix(a.String())
			if err != nil || !usable(prefix.Addr()) {
				continue
			}
			// Rank the default route above a private address: a container bridge is also private, but other machines
			// cannot reach it.
			r := 0
			if slices.Contains(standard, i.Name) {
				r += 4
			}
			if prefix.Addr().IsPrivate() {
				r += 2
			}
			if prefix.Addr().Is4() {
				r++
			}
			if r > rank {
				best, rank = prefix.Addr(), r
			}
		}
	}
	if rank < 0 {
		return net.IPv4(127, 0, 0, 1).To4() // no usable interface, so only nodes on this machine can join
	}
	return best.AsSlice()
}

func usable(a netip.Addr) bool { return a.IsValid() && a.IsGlobalUnicast() }

// sourceTo returns the source address that the kernel would use to reach to. It connects a UDP socket, which sends no
// packet.
func sourceTo(to netip.AddrPort) netip.Addr {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to))
	if err != nil {
		return netip.Addr{}
	}
	defer func() { _ = conn.Close() }()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap().WithZone("")
}

// defaultInterfaces returns the names of the network interfaces that have a default route. It reads /proc, so it finds
// none outside Linux.
func defaultInterfaces() (names []string) {
	for _, table := range []struct {
		path        string
		destination int // the field that is all zeros for a default route
		name        int
	}{{"/proc/net/route", 1, 0}, {"/proc/net/ipv6_route", 0, 9}} {
		file, err := os.Open(table.path)
		if err != nil {
			continue
		}
		for lines := bufio.NewScanner(file); lines.Scan(); {
			fields := strings.Fields(lines.Text())
			if len(fields) <= max(table.name, table.destination) || strings.Trim(fields[table.destination], "0") != "" {
				continue
			}
			if table.name == 9 && fields[1] != "00" { // an IPv6 default route also needs the prefix length 0
				continue
			}
			if name := fields[table.name]; name != "lo" {
				names = append(names, name)
			}
		}
		_ = file.Close()
	}
	return names
}
