package sampleservice

// MaxTypes is the most types that a service can have.
const MaxTypes = len(valueTypes)

// A valueType is a struct that a service caches. Each has a field ID, which is a string.
type valueType struct{ Name, Fields string }

// No two types have the same layout, because Go shares generic code between types of one shape.
var valueTypes = [...]valueType{
	{"User", "ID, Name, Email string; Roles []string; Created time.Time"},
	{"Product", "ID, Title string; Cents int64; Weight float64; Attributes map[string]string; InStock bool"},
	{"Order", "ID, UserID string; Lines []struct{ SKU string; Count int }; Cents int64; Paid *time.Time"},
	{"Session", "ID string; Token [32]byte; Expires time.Time"},
	{"Tenant", "ID, Name, Plan string; Seats int32; Features map[string]bool"},
	{"Invoice", "ID, OrderID, Currency string; Net, Tax int64; Issued, Due time.Time"},
	{"Address", "ID, Street, City, Postcode, Country string; Latitude, Longitude float64"},
	{"Cart", "ID string; Counts map[string]int; Coupon *string; Updated time.Time"},
	{"Review", "ID, Author, Text string; Stars uint8; Votes int32; Verified bool"},
	{"Category", "ID, Name string; Parent *Category; Children []string"},
	{"Shipment", "ID, Carrier string; Scans []struct{ Place string; At time.Time }; Delivered bool"},
	{"Price", "ID string; Cents int64; Currency [3]byte"},
	{"Stock", "ID string; Available, Reserved, Incoming int32"},
	{"Coupon", "ID string; Percent float32; From, Until time.Time; Uses, MaxUses int"},
	{"Article", "ID, Title, Body string; Tags, Authors []string; Published time.Time; Views uint64"},
	{"Image", "ID, Format string; Width, Height uint16; Thumbnail []byte"},
	{"Flag", "ID string; Enabled bool; Rollout float64; Default any"},
	{"Permission", "ID string; Actions map[string][]string; Inherited bool"},
	{"Quota", "ID string; Limit, Burst uint32; Window time.Duration"},
	{"Webhook", "ID, URL string; Secret []byte; Events []string; Retry struct{ Most int; Pause time.Duration }"},
}
