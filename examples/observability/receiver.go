package main

import (
	"context"
	"net/http"
	"time"
)

// acceptsOnlyTraces reports whether the OTLP receiver at a URL has an endpoint for traces but none for metrics, like
// Jaeger. After any other failure it returns false, and the exporters report the cause.
func acceptsOnlyTraces(ctx context.Context, url string) bool {
	return lacksEndpoint(ctx, url+"/v1/metrics") && !lacksEndpoint(ctx, url+"/v1/traces")
}

// lacksEndpoint sends an export without data, and reports whether the answer is 404.
func lacksEndpoint(ctx context.Context, url string) bool {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, http.NoBody)
	if err != nil {
		return false
	}
	request.Header.Set("Content-Type", "application/x-protobuf")
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusNotFound
}
