package resp

import (
	"cmp"
)

// Hello returns the command that selects RESP3. It also authenticates, unless the credentials are empty.
func Hello(username, password string) []string {
	if username == "" && password == "" {
		return []string{"HELLO", "3"}
	}
	return []string{"HELLO", "3", "AUTH", cmp.Or(username, "default"), password}
}

// Auth returns the command that authenticates without HELLO, or nil for empty credentials.
func Auth(username, password string) []string {
	switch {
	case username != "":
		return []string{"AUTH", username, password}
	case password != "":
		return []string{"AUTH", password}
	}
	return nil
}
