// This file compiles only after TestRollouts has appended the manual's Go blocks.
package main

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"errors"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
)

// client is the client of emptyUsers.
var client *nearcache.Client

func main() {}
