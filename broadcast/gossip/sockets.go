package gossip

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	maxPacket     = 64 << 10
	receiveBuffer = 2 << 20 // the requested size of the UDP socket's receive buffer (SO_RCVBUF)
)

// sockets is a memberlist.Transport on one UDP and one TCP port. It replaces memberlist's NetTransport, which allocates
// 64 KiB for each received packet and would cause most of the garbage collector's work. sockets allocates only the
// packet's size.
type sockets struct {
	udp     *net.UDPConn
	tcp     *net.TCPListener
	packets chan *memberlist.Packet
	streams chan net.Conn
	closing sync.Once
	closed  chan struct{}
	running sync.WaitGroup
}

// listen opens a TCP and a UDP socket on the same port. With port 0, the kernel picks a free TCP port. That port may be
// in use for UDP, so listen retries.
func listen(host string, port int) (*sockets, error) {
	ip := net.ParseIP(host)
	attempts := 1
	if port == 0 {
		attempts = 10
	}
	var failure error
	for range attempts {
		tcp, err := net.ListenTCP("tcp", &net.TCPAddr{IP: ip, Port: port})
		if err != nil {
			return nil, err
		}
		udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: ip, Port: tcp.Addr().(*net.TCPAddr).Port})
		if err != nil {
			_ = tcp.Close()
			failure = err
			continue
		}
		// Some systems refuse a large receive buffer, so halve the size until one is accepted.
		for size := receiveBuffer; size > 0 && udp.SetReadBuffer(size) != nil; size /= 2 {
		}
		s := &sockets{
			udp: udp, tcp: tcp, packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), closed: make(chan struct{}),
		}
		s.running.Go(s.receive)
		s.running.Go(s.accept)
		return s, nil
	}
	return nil, failure
}

func (s *sockets) receive() {
	for buffer := make([]byte, maxPacket); ; {
		size, from, err := s.udp.ReadFromUDPAddrPort(buffer)
		if err != nil {
			if !s.pause() {
				return
			}
			continue
		}
		if size == 0 {
			continue
		}
		p := &memberlist.Packet{Buf: bytes.Clone(buffer[:size]), From: net.UDPAddrFromAddrPort(from), Timestamp: time.Now()}
		select {
		case s.packets <- p:
		case <-s.closed:
			return
		}
	}
}

func (s *sockets) accept() {
	for {
		conn, err := s.tcp.Accept()
		if err != nil {
			if !s.pause() {
				return
			}
			continue
		}
		select {
		case s.streams <- conn:
		case <-s.closed:
			_ = conn.Close()
			return
		}
	}
}

// pause waits briefly after a socket error, such as "too many open files". It returns false if the sockets are closed.
func (s *sockets) pause() bool {
	timer := time.NewTimer(10 * time.Millisecond)
	defer timer.Stop()
	select {
	case <-s.closed:
		return false
	case <-timer.C:
		return true
	}
}

// GetAutoBindPort returns the bound port. It has the same name as the method of memberlist.NetTransport, so that
// network.port works with both.
func (s *sockets) GetAutoBindPort() int { return s.tcp.Addr().(*net.TCPAddr).Port }

// FinalAdvertiseAddr implements [memberlist.Transport].
func (s *sockets) FinalAdvertiseAddr(host string, port int) (net.IP, int, error) {
	if host == "" {
		return s.tcp.Addr().(*net.TCPAddr).IP, s.GetAutoBindPort(), nil
	}
	ip := net.ParseIP(host)
	if ip == nil {
		return nil, 0, fmt.Errorf("cannot advertise %q, which is not an IP address", host)
	}
	if short := ip.To4(); short != nil {
		ip = short
	}
	return ip, port, nil
}

// WriteTo implements [memberlist.Transport].
func (s *sockets) WriteTo(b []byte, address string) (time.Time, error) {
	return s.WriteToAddress(b, memberlist.Address{Addr: address})
}

// WriteToAddress implements [memberlist.NodeAwareTransport].
func (s *sockets) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	address, err := netip.ParseAddrPort(to.Addr)
	if err != nil {
		return time.Time{}, err
	}
	_, err = s.udp.WriteToUDPAddrPort(b, netip.AddrPortFrom(address.Addr().Unmap(), address.Port()))
	return time.Now(), err
}

// DialTimeout implements [memberlist.Transport].
func (s *sockets) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	return s.DialAddressTimeout(memberlist.Address{Addr: address}, timeout)
}

// DialAddressTimeout implements [memberlist.NodeAwareTransport].
func (s *sockets) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", to.Addr, timeout)
}

// PacketCh implements [memberlist.Transport].
func (s *sockets) PacketCh() <-chan *memberlist.Packet { return s.packets }

// StreamCh implements [memberlist.Transport].
func (s *sockets) StreamCh() <-chan net.Conn { return s.streams }

// Shutdown implements [memberlist.Transport].
func (s *sockets) Shutdown() error {
	s.closing.Do(func() {
		close(s.closed)
		_, _ = s.tcp.Close(), s.udp.Close()
	})
	s.running.Wait()
	return nil
}
