apiVersion: v2
name: starling
description: A cluster of Socket.IO gateway nodes that needs neither Redis nor sticky sessions
type: application
version: 0.8.0
appVersion: 0.8.0
# The preStop sleep action is on by default from 1.30.
kubeVersion: ">=1.30.0-0"
keywords: [socket.io, websocket]
