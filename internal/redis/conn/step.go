package conn

// Values of tracking.LinkError.Step on which other packages decide.
const (
	StepConnection = "connection"    // the tracking connection has closed
	StepHeartbeat  = "heartbeat"     // a heartbeat got no reply
	StepDoubt      = "doubt"         // there is evidence that the server has not pushed every change
	StepPrefixes   = "prefixes"      // the connection is replaced to track other prefixes
	StepSlots      = "CLUSTER SLOTS" // the server has not listed the slots of a cluster
)
