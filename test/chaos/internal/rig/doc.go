// Package rig has what the commands chaos and drills share: their values, the administration of servers, waits and exit codes.
package rig
