package main

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/wire/secret"
)

// A node is a service that has mounted nearcache.InspectHandler.
type node struct {
	name string // host:port, with the path if several nodes share the host
	url  *url.URL
}

func (c *call) nodesFlag() *texts {
	lists := new(texts)
	c.Var(lists, "nodes", "comma-separated URLs of the nodes to ask; may be repeated")
	return lists
}

// nodes reads all values of -nodes. A node that is named twice is asked once.
func nodes(lists texts) ([]node, error) {
	var all []node
	names, seen := make(map[string]int), make(map[string]bool)
	for _, list := range lists {
		for text := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' || r == '\n' }) {
			u, err := url.Parse(strings.TrimSpace(text))
			// An unescaped / ? or # in a password ends the host early, and leaves the @ in a later part.
			if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || strings.Contains(u.EscapedPath()+u.RawQuery+u.Fragment, "@") {
				return nil, usageError("-nodes takes comma-separated URLs, such as http://10.0.0.7:9090/nearcache,http://10.0.0.8:9090/nearcache; percent-encode a password")
			}
			if !seen[u.String()] {
				seen[u.String()] = true
				names[u.Host]++
				all = append(all, node{u.Host, u})
			}
		}
	}
	for i, n := range all {
		if names[n.name] > 1 {
			all[i].name += n.url.Path
		}
	}
	return all, nil
}

// secrets returns the credentials that a request carries. An error page may repeat them.
func (n node) secrets(authorization string) *secret.Keeper {
	secrets := new(secret.Keeper)
	if words := strings.Fields(authorization); len(words) > 0 {
		secrets.Add(words[len(words)-1])
	}
	if user := n.url.User; user != nil {
		password, _ := user.Password()
		secrets.Add(cmp.Or(password, user.Username()))
		secrets.Add(base64.StdEncoding.EncodeToString([]byte(user.Username() + ":" + password)))
	}
	for _, name := range []string{"password", "token"} {
		secrets.Add(n.url.Query().Get(name))
		secrets.Add(url.QueryEscape(n.url.Query().Get(name)))
	}
	return secrets
}

// An answer is one node's response to a query of its nearcache.InspectHandler.
type answer[T any] struct {
	node node
	body T
	err  error

	sent, came time.Time // when the request was sent and the response came, by this machine's clock
	date       time.Time // the response's Date header: the node's clock in whole seconds; zero if missing
}

// failure returns the message for a failed query. a.err must not be nil.
func (a answer[T]) failure() string {
	if _, hasStatus := errors.AsType[*statusError](a.err); hasStatus || errors.Is(a.err, errNoHandler) {
		return a.node.name + " gives a wrong answer: " + a.err.Error()
	}
	return a.node.name + " does not answer: " + a.err.Error()
}

// askNodes asks all nodes at once.
func askNodes[T any](ctx context.Context, c *call, nodes []node, question url.Values, patience time.Duration) []answer[T] {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	answers := make([]answer[T], len(nodes))
	var asking sync.WaitGroup
	for i, n := range nodes {
		asking.Go(func() {
			a := &answers[i]
			a.node, a.sent = n, time.Now()
			a.date, a.err = n.ask(ctx, c.env("NEARCACHE_AUTHORIZATION"), question, &a.body)
			a.came = time.Now()
		})
	}
	asking.Wait()
	return answers
}

var errNoHandler = errors.New("nearcache.InspectHandler is not mounted there: correct the path")

// A statusError is a response other than 200.
type statusError struct {
	code int
	page string
}

func (e *statusError) Error() string {
	return fmt.Sprintf("%d %s: %s", e.code, http.StatusText(e.code), e.page)
}

func (n node) ask(ctx context.Context, authorization string, question url.Values, into any) (date time.Time, err error) {
	address := *n.url
	query := address.Query()
	maps.Copy(query, question)
	address.RawQuery = query.Encode()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address.String(), nil)
	if err != nil {
		return date, errors.New("its URL cannot be used")
	}
	if authorization != "" {
		request.Header.Set("Authorization", strings.TrimSpace(authorization))
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		if failure, ok := errors.AsType[*url.Error](err); ok {
			err = failure.Err // without the URL, which may have a password
		}
		return date, n.secrets(authorization).Redact(err)
	}
	defer response.Body.Close()
	const longest = 16 << 20
	body, err := io.ReadAll(io.LimitReader(response.Body, longest))
	switch {
	case err != nil:
		return date, err
	case response.StatusCode != http.StatusOK:
		page := n.secrets(authorization).Hide(strings.TrimSpace(string(body)))
		return date, &statusError{response.StatusCode, shorten(page, 200)}
	case json.Unmarshal(body, into) != nil:
		return date, errNoHandler
	}
	date, _ = http.ParseTime(response.Header.Get("Date"))
	return date, nil
}
