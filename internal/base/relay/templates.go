package relay

// A Template names the Redis keys of a watched table's rows.
type Template struct {
	Table    string
	Text     string   // such as "user:{id}:card"
	Literals []string // the text before, between and after the columns; there is at least one
}

// A Cache is an open cache of a client. A drop-in client is one Cache for each of the client's prefixes.
type Cache struct {
	Name, Prefix string
	Serial       uint64 // distinguishes a reopened cache from its predecessor
}
