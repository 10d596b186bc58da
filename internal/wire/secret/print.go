package secret

// This file lets the public options types print without their passwords.

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/redis/rueidis"
)

// Hidden is printed in place of a secret.
const Hidden = "***"

// HideInOption returns a copy of an option without its passwords.
func HideInOption(option rueidis.ClientOption) rueidis.ClientOption {
	for _, password := range []*string{&option.Password, &option.Sentinel.Password} {
		if *password != "" {
			*password = Hidden
		}
	}
	option.InitAddress = HideInAddresses(option.InitAddress)
	option.Standalone.ReplicaAddress = HideInAddresses(option.Standalone.ReplicaAddress)
	return option
}

// HideInAddresses returns a copy of URLs or addresses without their credentials. It hides the user too, because a token
// can stand in that place. It parses nothing, because a program is likely to print the very URL that is malformed.
func HideInAddresses(addresses []string) (clean []string) {
	for _, address := range addresses {
		if before, _, found := strings.Cut(address, "password="); found {
			address = before + "password=" + Hidden
		}
		if end := strings.LastIndex(address, "@"); end >= 0 {
			scheme, _, hasScheme := strings.Cut(address[:end], "://")
			if address = Hidden + address[end:]; hasScheme && !strings.ContainsAny(scheme, ":@=") {
				address = scheme + "://" + address
			}
		}
		clean = append(clean, address)
	}
	return clean
}

// Print prints a struct without a method Format. It keeps the flags of f, but always uses the verb v, because fmt
// follows the pointers in a struct if the verb does not fit them. Those lead to private keys and logins.
func Print(f fmt.State, options any) { fmt.Fprintf(f, fmt.FormatString(f, 'v'), options) }

// PrintFields prints a struct that embeds a type with a method Format, which would otherwise print only the embedded
// fields. All fields must be exported, and none may be a pointer.
func PrintFields(f fmt.State, options any) {
	value, separator := reflect.ValueOf(options), " "
	if f.Flag('#') {
		fmt.Fprint(f, value.Type())
		separator = ", "
	}
	var fields []string
	for field, part := range value.Fields() {
		text := fmt.Sprintf(fmt.FormatString(f, 'v'), part.Interface())
		if f.Flag('+') || f.Flag('#') {
			text = field.Name + ":" + text
		}
		fields = append(fields, text)
	}
	fmt.Fprintf(f, "{%s}", strings.Join(fields, separator))
}
