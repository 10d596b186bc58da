// Package conn keeps all connections of a client on one server, when the name they are made to may lead to another one.
//
// After a failover one name (a DNS record, a Kubernetes Service, the endpoint of a managed service, a proxy) leads to another server. The old server
// lives on as a replica. Connections that exist stay where they are. So a client may follow what one server announces, read from a second and write
// to a third, and nothing tells it.
//
// # Guarantees
//
//   - A connection of a [Client] is used only after the server at its other end has said who it is: its run ID and its role.
//   - While a link is live ([Pinned.Live]), a command of the Client that begins is carried out by the server of that link, or fails.
//   - Without a live link, it is carried out by a server that was a primary when the connection was made.
//   - A command is repeated only if no server has carried it out: it was never sent, or it was refused with READONLY.
//   - When the link proves another server, or the server says that it is no primary, new commands go to new connections at once. Commands
//     that are under way may end where they are, for [Options.Timeout]; then their connections are closed.
//
// A server is known by its run ID, never by its address. A user without the right to INFO is not told the run ID. Then the role
// is all that is known, and every connection is replaced whenever a link becomes live.
//
// # What it costs
//
// Each new connection takes one more round trip, and each command two atomic additions.
//
// The package knows nothing of caches or of what a link is for.
package conn
