// Package browser tests the page of examples/live in a headless Chromium. It presses the buttons, uses the keyboard,
// and measures the contrast of the light and the dark theme.
//
// It is a separate module, so that the examples do not depend on a browser's protocol. The flag -screenshots renews the
// manual's pictures of the page:
//
//	go test -run TestScreenshots -screenshots ../../docs
package browser
