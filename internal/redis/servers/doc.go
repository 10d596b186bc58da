// Package servers keeps the Redis servers of a client: their connections, the links that tell which keys change, and the knowledge of who owns which key. It
// answers two questions: who answers for this key, and may L1 keep the answer?
//
// The package knows nothing of what a key holds. It never calls the packages that use it, except through [News]: a key was written, everything was flushed, or
// pushes may not come.
//
// What the code relies on:
//
//   - L1 keeps an answer only under the shard of the server that gave it. [Server.ShardFor] returns that shard, or nil.
//   - The shard of a server is live only while a link protects it, or while the server is degraded and every entry has a short life.
//   - When a server loses slots, L1 forgets everything that came from it, before the as-of time of its link moves on.
//   - The methods of a link's handler run on the goroutine that reads the link. None may block.
package servers
