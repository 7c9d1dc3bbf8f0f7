# The controllers' namespace. Groups live in their own namespaces.
apiVersion: v1
kind: Namespace
metadata:
  name: bloodraven-system
