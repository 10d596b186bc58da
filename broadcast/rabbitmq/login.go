package rabbitmq

import (
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A broker says that it refuses a password only to a client with the capability authentication_failure_close.
// Otherwise it hangs up, as it does when it restarts. amqp091-go reads that refusal, but does not announce the
// capability, and replaces the capabilities in Config.Properties during the handshake. It asks the login for its
// response right afterwards, so only the login can add one.
type announcingLogin struct {
	amqp.Authentication
	properties amqp.Table
}

func (l announcingLogin) Response() string {
	if capabilities, ok := l.properties["capabilities"].(amqp.Table); ok {
		capabilities["authentication_failure_close"] = true
	}
	return l.Authentication.Response()
}

// announcingLogins returns the logins for a connection with its own copy of the properties.
func announcingLogins(url string, config amqp.Config) []amqp.Authentication {
	logins := config.SASL
	if logins == nil {
		logins = passwordsIn(url)
	}
	if logins == nil {
		return nil
	}
	return lists.Map(logins, func(login amqp.Authentication) amqp.Authentication {
		return announcingLogin{login, config.Properties}
	})
}

// passwordsIn returns the logins that amqp091-go takes from a URL, or nil unless all of them use its password.
func passwordsIn(url string) (logins []amqp.Authentication) {
	uri, err := amqp.ParseURI(url)
	if err != nil {
		return nil // the dial reports it
	}
	if uri.AuthMechanism == nil {
		return []amqp.Authentication{uri.PlainAuth()}
	}
	for _, mechanism := range uri.AuthMechanism {
		switch strings.ToUpper(mechanism) {
		case "PLAIN":
			logins = append(logins, uri.PlainAuth())
		case "AMQPLAIN":
			logins = append(logins, uri.AMQPlainAuth())
		default:
			return nil
		}
	}
	return logins
}
