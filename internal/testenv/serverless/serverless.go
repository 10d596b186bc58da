// Package serverless imitates a Redis service without BCAST tracking, such as ElastiCache Serverless, Dragonfly or Upstash. It is a proxy
// in front of a real server. It refuses the commands that one of those services lacks, and answers PING itself.
package serverless

import (
	"bufio"
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/forward"
	"github.com/go-nearcache/nearcache/internal/wire/resp"
)

// refused is taken from the services' documentation. A name without a subcommand stands for all subcommands.
var refused = strings.Split("acl,asking,bgrewriteaof,bgsave,client caching,client getredir,client id,client info,client kill,client list,"+
	"client no-evict,client no-touch,client pause,client reply,client tracking,client trackinginfo,client unblock,client unpause,cluster,"+
	"commandlog,config,copy,debug,fcall,fcall_ro,function,keys,lastsave,latency,memory,migrate,monitor,move,object,psubscribe,psync,"+
	"pubsub numpat,punsubscribe,replicaof,reset,role,save,script kill,shutdown,slaveof,slowlog,swapdb,sync,wait", ",")

// clusterQueries are the subcommands of CLUSTER that a service in cluster mode answers.
var clusterQueries = []string{"countkeysinslot", "getkeysinslot", "info", "keyslot", "myid", "nodes", "shards", "slots"}

// A Proxy is the service. Its methods may be called from any goroutine.
type Proxy struct {
	forwarder         *forward.Forwarder
	requests, replies forward.Gate
	serverPort        string // empty unless the server is a cluster

	mu        sync.Mutex
	forwarded map[string]int // by command, in lower case
}

// Start starts a proxy for the server at an address. It ends with the test.
func Start(t testing.TB, address string) *Proxy {
	t.Helper()
	return start(t, address, "")
}

// StartCluster is Start for a cluster node that owns all slots. Like ElastiCache Serverless, the proxy presents itself as that node.
func StartCluster(t testing.TB, address string) *Proxy {
	t.Helper()
	return start(t, address, port(address))
}

func port(address string) string { return address[strings.LastIndexByte(address, ':'):] }

// asItself replaces the server's port with the proxy's, in a reply that describes the cluster.
func (p *Proxy) asItself(frame []byte) []byte {
	if p.serverPort == "" || frame[0] != '*' {
		return frame
	}
	return bytes.ReplaceAll(frame, []byte("\n"+p.serverPort+"\r"), []byte("\n"+port(p.Addr())+"\r")) // ":6379" is also its form in RESP
}

func start(t testing.TB, address, serverPort string) *Proxy {
	t.Helper()
	p := &Proxy{serverPort: serverPort, forwarded: make(map[string]int)}
	var err error
	if p.forwarder, err = (forward.Options{Relay: p.relay}).New(address); err != nil {
		t.Fatalf("serverless: %v", err)
	}
	t.Cleanup(p.forwarder.Close)
	return p
}

// Addr returns the address that clients connect to.
func (p *Proxy) Addr() string { return p.forwarder.Addr() }

// Break closes all connections. New ones are forwarded.
func (p *Proxy) Break() { p.forwarder.Cut("") }

// HoldReplies delays all that the server sends, until release is called. The proxy still answers PING on an idle connection.
func (p *Proxy) HoldReplies() (release func()) { return hold(&p.replies) }

// HoldRequests delays the commands for the server, until release is called. HELLO passes, because a test cannot tell a heartbeat's from another.
func (p *Proxy) HoldRequests() (release func()) { return hold(&p.requests) }

func hold(gate *forward.Gate) (release func()) {
	gate.Shut()
	return sync.OnceFunc(gate.Open)
}

// Forwarded returns how often a command, such as "XREAD", has been sent to the server.
func (p *Proxy) Forwarded(command string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.forwarded[strings.ToLower(command)]
}

// A session is one client's connection. Replies keep the order of their commands.
type session struct {
	*forward.Conn
	proxy *Proxy

	mu   sync.Mutex // held while the client is written to
	owed [][]byte   // for each command without a reply: the proxy's own, or nil for the server's
}

func (p *Proxy) relay(conn *forward.Conn) (requests, replies func()) {
	s := &session{Conn: conn, proxy: p}
	return s.forwardRequests, s.forwardReplies
}

// ownReply returns nil for a command that the server answers.
func (p *Proxy) ownReply(words []string) []byte {
	name := strings.ToLower(words[0])
	switch {
	case name == "ping" && len(words) == 1:
		return []byte("+PONG\r\n")
	case name == "ping":
		return fmt.Appendf(nil, "$%d\r\n%s\r\n", len(words[1]), words[1])
	case name == "cluster" && p.serverPort != "" && len(words) > 1 && slices.Contains(clusterQueries, strings.ToLower(words[1])):
	case slices.Contains(refused, name):
		return fmt.Appendf(nil, "-ERR unknown command '%s'\r\n", name)
	case len(words) > 1 && slices.Contains(refused, name+" "+strings.ToLower(words[1])):
		return fmt.Appendf(nil, "-ERR unknown subcommand '%s'\r\n", strings.ToLower(words[1]))
	}
	return nil
}

func (s *session) forwardRequests() {
	for from := bufio.NewReader(s.Client); ; {
		words, err := memory.ReadCommand(from)
		if err != nil || len(words) == 0 {
			return
		}
		own := s.proxy.ownReply(words)
		s.mu.Lock()
		s.owed = append(s.owed, own)
		s.sendOwnLocked()
		s.mu.Unlock()
		if own != nil {
			continue
		}
		if !strings.EqualFold(words[0], "hello") {
			s.proxy.requests.Pass(s.Done)
		}
		if _, err := s.Server.Write(resp.AppendCommand(nil, words...)); err != nil {
			return
		}
		s.proxy.mu.Lock()
		s.proxy.forwarded[strings.ToLower(words[0])]++
		s.proxy.mu.Unlock()
	}
}

func (s *session) forwardReplies() {
	for from := bufio.NewReader(s.Server); ; {
		frame, err := resp.ReadFrame(from)
		if err != nil {
			return
		}
		s.proxy.replies.Pass(s.Done)
		s.mu.Lock()
		_, _ = s.Client.Write(s.proxy.asItself(frame)) // forwardRequests notices a client that has gone
		if len(s.owed) > 0 && !isMessage(frame) {
			s.owed = s.owed[1:]
			s.sendOwnLocked()
		}
		s.mu.Unlock()
	}
}

// sendOwnLocked sends the proxy's own replies whose turn it is.
func (s *session) sendOwnLocked() {
	for ; len(s.owed) > 0 && s.owed[0] != nil; s.owed = s.owed[1:] {
		_, _ = s.Client.Write(s.owed[0])
	}
}

// isMessage reports whether a frame is a Pub/Sub message, which answers no command.
func isMessage(frame []byte) bool {
	return bytes.HasPrefix(frame[1:], []byte("3\r\n$7\r\nmessage\r\n")) || bytes.HasPrefix(frame[1:], []byte("3\r\n$8\r\nsmessage\r\n"))
}
